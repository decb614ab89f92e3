"""What library.py imports by its name alone: it needs modules of Python's and of a package that nothing else does."""

from graphlib import TopologicalSorter

from werkzeug.middleware.proxy_fix import ProxyFix

PRICE = len([*TopologicalSorter({"tea": ["cup"]}).static_order(), ProxyFix])
