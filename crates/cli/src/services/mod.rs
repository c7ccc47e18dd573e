//! The work behind the commands: long-running processes, and code that several commands share.
//!
//! Running a machine:
//! - `daemon`: runs the nodes of this process, for `run` and `etcd`.
//! - `start`: decides whether a machine forms, joins or resumes a cluster.
//! - `join`: asks a running cluster to admit this machine.
//! - `waiting_ports`: serves the ports of a machine before its nodes run.
//! - `etcd`: translates the flags of etcd into a configuration, and starts a machine with it.
//!
//! Inspecting and changing a cluster:
//! - `survey`: collects and formats the state of all nodes.
//! - `top`: fetches the report on who uses the store.
//! - `overview`: prints the leases or the locks.
//! - `member_calls`: adds and removes machines.
//! - `init_dir`: keeps the directory of `paxosd init` up to date.
//!
//! Credentials:
//! - `certs`: issues certificates. `token`: generates tokens. `files`: writes secret files.
//!
//! Backups:
//! - `backup_file`: opens, writes and describes backup files.
//! - `backup_series`: replaces a backup file, and keeps the earlier ones that are still needed.
//! - `archive`: the archiver, and replay of an archive.
//! - `restore`: creates the first learner of a new cluster from saved data.

pub(crate) mod archive;
pub(crate) mod backup_file;
pub(crate) mod backup_series;
pub(crate) mod certs;
pub(crate) mod daemon;
pub(crate) mod etcd;
pub(crate) mod files;
pub(crate) mod init_dir;
pub(crate) mod join;
pub(crate) mod member_calls;
pub(crate) mod overview;
pub(crate) mod restore;
pub(crate) mod start;
pub(crate) mod survey;
pub(crate) mod token;
pub(crate) mod top;
pub(crate) mod waiting_ports;
