//! Many gRPC calls on one connection do not harm each other.
