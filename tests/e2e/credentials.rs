//! Wrong, refused and expiring certificates and tokens are explained.
