//! When a node is healthy, and when it may serve callers.
