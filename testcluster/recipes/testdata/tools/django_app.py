# The test puts the settings and the function transact of drivers.md before this. The argument is the URL of another node.
import subprocess, sys
import django
from django.conf import settings
from django.core.management import call_command

settings.configure(DATABASES=DATABASES, INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth"], USE_TZ=True)
django.setup()
call_command("migrate", verbosity=0)

from django.contrib.auth.models import User
from django.db import connection

transact(lambda: User.objects.create(username="ann", first_name="a"))
attempts = 0

def rename():
    global attempts
    attempts += 1
    connection.cursor().execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
    user = User.objects.get(username="ann")
    if attempts == 1:
        subprocess.run(["psql", "-qc", "UPDATE auth_user SET first_name = first_name || 'b'", sys.argv[1]], check=True)
    user.first_name += "c"
    user.save()

transact(rename)
print("attempts:", attempts)
