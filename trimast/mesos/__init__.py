"""The parts of the Mesos API that masters, agents and the local proxy share."""
