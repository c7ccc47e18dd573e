//! Gives the libraries the same features in all development builds. This crate has no code.
//!
//! Cargo chooses a library's features by the packages that a command selects. If they differ, it
//! compiles the library again, and everything that uses it. So each package has this crate as a
//! dev-dependency, and its `Cargo.toml` asks for all features that differ. Releases do not use it.
//!
//! `crates/tidy/tests/tidy/build.rs` names the library that is missing here.
