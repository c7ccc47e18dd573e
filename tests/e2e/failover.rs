//! The command line moves to another node when its node hangs or is cut off.
