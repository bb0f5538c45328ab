"""Views of services: their rollouts and addresses."""
