"""A test bed of machines with systemd and their own disks; see docs/development/testing.md."""
