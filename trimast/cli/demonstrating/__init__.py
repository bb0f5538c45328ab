"""The parts of `trimast demo`: the workload, the scenario and the report."""
