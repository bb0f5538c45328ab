"""The leader's handling of frameworks: subscriptions, offers, launches and status updates."""
