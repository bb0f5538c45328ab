import asyncio
import time

import aiohttp
from prometheus_client import Counter
from prometheus_client.parser import text_string_to_metric_families

from trimast.net.server.http_server import HttpServer, new_application
from trimast.net.server.metrics import add_metrics_route, new_registry


def test_prometheus_can_parse_the_metrics() -> None:
    async def main() -> None:
        registry = new_registry()
        Counter("trimast_toys_total", "Toys.", registry=registry).inc(3)
        app = new_application()
        add_metrics_route(app, registry)
        server = HttpServer(app, host="127.0.0.1", port=0)
        await server.start()
        async with (
            aiohttp.ClientSession() as session,
            session.get(f"http://{server.address}/metrics") as response,
        ):
            await session.get(f"http://{server.address}/typo")
            content_type, text = response.headers["Content-Type"], await response.text()
        await server.stop()
        assert content_type == "text/plain; version=0.0.4; charset=utf-8"
        found = {
            sample.name: sample.value
            for family in text_string_to_metric_families(text)
            for sample in family.samples
        }
        assert found["trimast_toys_total"] == 3
        assert found["process_open_fds"] > 0
        assert found["trimast_build_info"] == 1
        assert abs(found["trimast_clock_seconds"] - time.time()) < 60
        responses = registry.get_sample_value
        name = "trimast_http_responses_total"
        assert responses(name, {"route": "/metrics", "code": "200"}) == 1
        assert responses(name, {"route": "unknown", "code": "404"}) == 1
        assert responses("trimast_http_response_seconds_count", {"route": "/metrics"}) == 1

    asyncio.run(main())


def test_registries_are_independent() -> None:
    for _ in range(2):
        Counter("trimast_toys_total", "Toys.", registry=new_registry())
