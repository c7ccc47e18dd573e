//! Cut links, and machines that are cut off from the others.
