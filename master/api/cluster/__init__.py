"""The routes for operators: masters, agents, pools, roles, the policy and backups."""
