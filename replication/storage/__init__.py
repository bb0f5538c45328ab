"""Files of a replica: write-ahead log, term and vote, snapshots, identity."""
