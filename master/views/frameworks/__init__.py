"""Views of frameworks and their offers, and the events of the Mesos operator API."""
