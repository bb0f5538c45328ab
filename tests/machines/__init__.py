"""Tests of the Debian package on machines that reboot, stop, die and get cloned."""
