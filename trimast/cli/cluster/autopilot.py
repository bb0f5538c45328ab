"""`trimast master autopilot`: shows and configures the automatic replacement of masters."""

import json

import click

from trimast.cli.connection import Masters, Target, masters_options, resolve_masters
from trimast.cli.errors import cli_errors
from trimast.cli.output import json_option
from trimast.net.client.responses import AutopilotStatus
from trimast.net.errors import ClusterError, ErrorCode


@click.command()
@click.argument("switch", required=False, type=click.Choice(["on", "off"]))
@click.option("--size", type=int, metavar="N", help="Wanted number of voters: 1, 3, 5, 7 or 9.")
@masters_options
@json_option
def autopilot(switch: str | None, size: int | None, target: Target, as_json: bool) -> None:
    """Show the autopilot, turn it on or off, or set the wanted number of voters.

    Further masters are spares. The autopilot swaps a voter that has failed for a spare.
    """
    with cli_errors(), resolve_masters(target, waits=True).api() as api:
        if switch is not None or size is not None:
            is_on = None if switch is None else switch == "on"
            api.write("POST", "/v1/autopilot", {"is_on": is_on, "size": size})
        status: AutopilotStatus = api.get("/v1/autopilot")
    if as_json:
        print(json.dumps(status))
        return
    state = f"on, with a wanted size of {status['size']}" if status["is_on"] else "off"
    print(f"the autopilot is {state}; {status['detail']}")
    for master in status["masters"]:
        role = "voter" if master["is_voter"] else "spare"
        print(f"{master['id']}  {role}  {master['condition']}  {master['zone']}".rstrip())


def fetch_autopilot(masters: Masters) -> AutopilotStatus | None:
    """Return the status, or None if the cluster has no certificates."""
    try:
        with masters.api() as api:
            status: AutopilotStatus = api.get("/v1/autopilot")
    except ClusterError as error:
        if error.code is ErrorCode.NOT_FOUND:
            return None
        raise
    return status
