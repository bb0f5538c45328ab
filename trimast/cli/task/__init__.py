"""Commands that list tasks and access their sandboxes."""
