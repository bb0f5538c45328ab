"""Compares what agents claim with what they are trusted with."""

from trimast.model.agent import AgentInfo, AgentTraits
from trimast.model.attributes import Attribute
from trimast.model.resources import Resources

RACK, ZONE = Attribute("rack", "r1"), Attribute("zone", "a")
EIGHT = Resources.of({"cpus": 8_000})


def test_the_order_of_attributes_means_nothing() -> None:
    info = AgentInfo("host", 5051, EIGHT, (RACK, ZONE))
    trusted = AgentTraits("host", EIGHT, (ZONE, RACK))
    assert info.within(trusted) == info
    assert info.traits.beyond(trusted) == ""


def test_an_attribute_cannot_hide_another_in_its_text() -> None:
    trusted = AgentTraits("host", EIGHT, (RACK, ZONE))
    hidden = AgentTraits("host", EIGHT, (Attribute("rack", "r1;zone:a"),))
    assert hidden.beyond(trusted) == "rack:r1;zone:a, no rack:r1, no zone:a"


def test_slight_growth_of_a_resource_is_not_reported() -> None:
    trusted = AgentTraits("host", Resources.of({"mem": 64_000}))
    assert AgentTraits("host", Resources.of({"mem": 65_000})).beyond(trusted) == ""
    assert AgentTraits("host", Resources.of({"mem": 65_001})).beyond(trusted) == "mem:65.001"
