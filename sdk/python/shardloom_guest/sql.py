"""The object's SQLite database. Importing this module adds the SQL interface to the component."""

from shardloom_sql import *  # noqa: F403
