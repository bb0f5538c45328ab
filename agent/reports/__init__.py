"""Status reports, which are sent in order and resent until a master acknowledges them."""
