"""The harnesses that tests share. README.md says which one to use."""
