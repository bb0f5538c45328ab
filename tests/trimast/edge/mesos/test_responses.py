"""JSON responses with JSONP and compression."""

import asyncio
import gzip

import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request

from trimast.edge.mesos.calls import Refusal
from trimast.edge.mesos.responses import COMPRESSED_FROM_BYTES, text_response

LARGE = b"[" + b" " * COMPRESSED_FROM_BYTES + b"]"


def answer(path: str, body: bytes, **headers: str) -> tuple[bytes, dict[str, str]]:
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    response = asyncio.run(text_response(make_mocked_request("GET", path, named), body))
    assert isinstance(response, web.Response)
    assert isinstance(response.body, bytes)
    return response.body, dict(response.headers)


def test_json_has_its_content_type_without_a_charset() -> None:
    assert answer("/state", b"{}") == (b"{}", {"Content-Type": "application/json"})


def test_jsonp_calls_a_function() -> None:
    body, headers = answer("/state?jsonp=jQuery.cb_1", b"{}")
    assert (body, headers["Content-Type"]) == (b"jQuery.cb_1({});", "text/javascript")
    for name in ("alert(1)//", "", "a b", "x" * 200):
        with pytest.raises(Refusal, match="jsonp"):
            answer(f"/state?jsonp={name}", b"{}")


@pytest.mark.parametrize("accept", ["gzip", "deflate, GZIP;q=0.5, br"])
def test_large_responses_are_compressed_on_request(accept: str) -> None:
    body, headers = answer("/state", LARGE, Accept_Encoding=accept)
    assert headers["Content-Encoding"] == "gzip"
    assert gzip.decompress(body) == LARGE
    huge = LARGE * 50
    assert gzip.decompress(answer("/state", huge, Accept_Encoding=accept)[0]) == huge


@pytest.mark.parametrize("accept", ["", "identity", "gzip;q=0", "br, deflate"])
def test_responses_are_compressed_only_on_request(accept: str) -> None:
    body, headers = answer("/state", LARGE, Accept_Encoding=accept)
    assert (body, "Content-Encoding" in headers) == (LARGE, False)


def test_small_responses_are_not_compressed() -> None:
    body, headers = answer("/state", b"{}", Accept_Encoding="gzip")
    assert (body, "Content-Encoding" in headers) == (b"{}", False)
