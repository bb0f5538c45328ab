"""The `trimast` command, with its subcommands grouped by subject."""
