//! Revisions never go back: not after a restore, a recovery or an import.
