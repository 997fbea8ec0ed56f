"""A Django application with django-cacheops. It reads actions from stdin, and prints their results, as lines of JSON.

Its arguments are the Redis port, the path of the database that all pods share, and further settings as JSON.
"""

import json
import sys
from concurrent.futures import ThreadPoolExecutor

import django
from django.conf import settings
from django.db import connection, models

settings.configure(
    INSTALLED_APPS=["cacheops", "__main__"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": sys.argv[2]}},
    CACHEOPS_REDIS=f"redis://127.0.0.1:{sys.argv[1]}?socket_timeout=120",  # the machine may be slow
    CACHEOPS={"*.*": {"ops": "all", "timeout": 3600}},
    **json.loads(sys.argv[3]),
)
django.setup()


class Item(models.Model):
    name = models.TextField()
    category = models.IntegerField(default=1)
    price = models.IntegerField(default=10**6)
    deleted_at = models.IntegerField(null=True)

    class Meta:
        db_table = "item"


def migrate():
    with connection.schema_editor() as editor:
        editor.create_model(Item)


def create(name):
    Item.objects.create(name=name)


def soft_delete(name):
    item = Item.objects.nocache().get(name=name)
    item.deleted_at = 1
    item.save()


def rename_unnoticed(name):
    """Renames all items behind the cache's back, so that a query's result shows whether it was cached."""
    with connection.cursor() as cursor:
        cursor.execute("UPDATE item SET name = %s", [name])


def not_deleted():
    return sorted(item.name for item in Item.objects.filter(deleted_at__isnull=True))


def search(*prices):
    """Makes a query for each price in a range, all under one condition, and returns the distinct results."""

    def names(price):
        return " ".join(sorted(item.name for item in Item.objects.filter(category=1, price__gt=price)))

    with ThreadPoolExecutor(16) as threads:
        return sorted({*threads.map(names, range(*prices))})


ACTIONS = {action.__name__: action for action in (migrate, create, soft_delete, rename_unnoticed, not_deleted, search)}

for line in sys.stdin:
    name, *arguments = json.loads(line)
    print(json.dumps(ACTIONS[name](*arguments)), flush=True)
