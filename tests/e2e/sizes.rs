//! Requests with sizes around every limit: each is applied or refused, and no node ends.
