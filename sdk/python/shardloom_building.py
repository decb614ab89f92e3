"""Imports a handler within the component that is being built, and then puts in what it will need there."""

from __future__ import annotations

import contextlib
import gc
import json
import os
import sys
from collections.abc import Callable
from importlib import import_module
from types import ModuleType

from wit_world import exports

import shardloom_files as files
import shardloom_locale
import shardloom_sources as sources
import shardloom_top as top
from shardloom_late import defines_coroutines, import_early
from shardloom_preload import preload

#: Where the build has the handler's directory.
PROJECT = "/0"


def load(name: str, warnings: str, settings: str | None, migrations_file: str) -> None:
    """Registers the handler as the export. Warnings go to a file, since the compiler shows what is printed only where it fails."""

    def tell(warning: str) -> None:
        with open(warnings, "a", encoding="utf-8") as file:
            print(warning, file=file)

    shardloom_locale.install(lambda: True)
    top.watch(tell)
    handler = import_module(name)
    if settings is not None:
        handler = _export_class(handler, settings)
    if hasattr(exports, "handler"):
        exports.handler.guest(handler.Handler)
    else:
        exports.incoming_handler.guest(handler.IncomingHandler)
    applications = getattr(sys.modules.get("shardloom_http.gateway"), "applications", [])
    if applications and "django.core.handlers.wsgi" in sys.modules:
        _begin_django()
    import_early(top.own, top.packaged, top.standard, top.warn)
    if top.errors:
        raise RuntimeError(top.FAILED)
    if "shardloom_guest" in sys.modules and ("asyncio" in sys.modules or defines_coroutines(top.own)):
        import_module("shardloom_event_loop")
    preload()
    if applications:
        _keep_for_frameworks()
    for application in applications:
        _compile_templates(application)
    if migrations := sys.modules.get("shardloom_sql.migrations"):
        migrations.embed(PROJECT)
        _declare_migrations(name, migrations_file, tell)
    files.install(PROJECT)
    if tempfile := sys.modules.get("tempfile"):
        # Frameworks keep uploads in these, and there is no disk for large ones to move to.
        tempfile.SpooledTemporaryFile.rollover = lambda _: None
    # Otherwise each instance would go through all that the build has made, and so copy the memory that it is in.
    gc.collect()
    gc.freeze()


def _export_class(module: ModuleType, settings: str) -> ModuleType:
    """Returns a module whose `Handler` runs the class, and writes the class's settings to a file."""
    from shardloom_guest import Durable, serve
    from shardloom_guest.classes.discovery import find_class
    from shardloom_guest.classes.dispatch import Dispatcher

    explicit = vars(module).get("Handler")
    if isinstance(explicit, type) and not issubclass(explicit, Durable):
        return module
    dispatcher = Dispatcher(explicit if isinstance(explicit, type) else find_class(module))
    with open(settings, "w", encoding="utf-8") as file:
        json.dump(dispatcher.definition.settings, file)
    wrapper = ModuleType(module.__name__)
    vars(wrapper)["Handler"] = serve(dispatcher.with_codes)
    return wrapper


def _declare_migrations(handler: str, path: str, tell: Callable[[str], None]) -> None:
    """Writes the handler's SQL migrations to a file, if they are known."""
    # A handler may have caught a failed import of the package.
    if "shardloom_sql" not in sys.modules:
        return
    from shardloom_sql.discovery import UnknownMigrations, find_migrations, handler_modules, opened_lists

    try:
        migrations = find_migrations(handler_modules({handler, *top.own}, top.packaged), opened_lists())
    except UnknownMigrations as advice:
        tell(f"note: the SQL migrations cannot be checked before a deploy: {advice}")
        return
    if migrations:
        with open(path, "w", encoding="utf-8") as file:
            json.dump([{"name": name, "script": script} for name, script in migrations], file)


def _keep_for_frameworks() -> None:
    """Reads the files and modules that they look for while they answer."""
    files.keep_those_of(PROJECT)
    sources.keep(PROJECT)
    for name in top.packaged.intersection(sys.modules):
        for directory in filter(os.path.isdir, getattr(sys.modules[name], "__dict__", {}).get("__path__", [])):
            for entry in files.DIRECTORIES.intersection(os.listdir(directory)):
                files.keep(f"{directory}/{entry}")
            if name.rpartition(".")[0] not in top.packaged:
                sources.keep(directory, name)
    sources.keep(os.path.dirname(contextlib.__file__))
    sources.install()


def _begin_django() -> None:
    """Django leaves this to its first request, and each request is the first of an instance. Translations are files, too."""
    import_module("django.utils.translation").gettext("Yes")
    _ = import_module("django.urls").get_resolver().reverse_dict
    for backend in import_module("django.template").engines.all():
        if hasattr(backend, "engine"):
            _ = backend.engine.template_loaders, backend.engine.template_context_processors


def _compile_templates(application: object) -> None:
    """Spares each instance of Flask the compiling of its templates. One that is wrong fails where it is used, as in tests."""
    templates = getattr(application, "jinja_env", None)
    if templates is None:
        return
    with contextlib.suppress(Exception):
        for name in templates.list_templates():
            with contextlib.suppress(Exception):
                templates.get_template(name)
