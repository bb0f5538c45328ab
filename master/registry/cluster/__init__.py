"""The machines and the rules of the cluster: agents, masters, pools, roles and backups."""
