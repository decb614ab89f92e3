"""The implementation of classes. Import the public names from `shardloom_guest`.

In reading order: `durable` is the base class and `methods` has its decorators. `definition` checks a class,
`dispatch` runs its calls, and `context` limits an instance to the current call. `codec` and `schema` convert
values. The other modules implement the members of `Durable`.
"""
