"""Places keys that start with `eu/` in the pool `eu`. The empty string selects the workload's own pool."""


def pool_of(key: str) -> str:
    return "eu" if key.startswith("eu/") else ""
