"""What test_flask.py asks of Django, which imports its views and finds its templates and translations only when it answers."""

from pathlib import Path

from django.conf import settings
from django.core.wsgi import get_wsgi_application

TEMPLATES = Path(__file__).with_name("templates")

settings.configure(
    ALLOWED_HOSTS=["*"],
    LANGUAGE_CODE="de",
    ROOT_URLCONF="blog_views",
    TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates", "DIRS": [TEMPLATES]}],
)
application = get_wsgi_application()
