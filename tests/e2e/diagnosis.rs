//! `paxosd status` and `paxosd why` name each state in which a cluster needs help.
