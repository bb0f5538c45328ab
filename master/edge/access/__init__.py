"""Authentication, authorization, auditing and certificate issuance."""
