"""The HTTP clients of users and of machines that join. They import little, to start fast."""
