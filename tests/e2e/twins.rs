//! A machine that was replaced starts again beside its replacement.
