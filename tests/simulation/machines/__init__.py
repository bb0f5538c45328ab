"""Simulated clusters whose machines reboot, lose power, stop and are cloned."""
