"""The routes for frameworks, their offers, and tasks."""
