"""Inserts rows for ever, and appends the writer's name and the row to a log after each commit."""
import sys
import time

import psycopg2

name, address, synchronous_commit, path = sys.argv[1:]
log = open(path, "a", buffering=1)
cursor = None
while True:
    time.sleep(0.05)
    try:
        if cursor is None or cursor.connection.closed:
            connection = psycopg2.connect(
                host=address, user="postgres", password="SUPERUSER_PASSWORD", connect_timeout=2, tcp_user_timeout=2000,
                keepalives_idle=1, keepalives_interval=1,
                options=f"-c synchronous_commit={synchronous_commit} -c log_min_messages=fatal")
            connection.autocommit = True
            cursor = connection.cursor()
        row = f"{name} {time.monotonic_ns()}"
        cursor.execute("CREATE TABLE IF NOT EXISTS writes (line text); INSERT INTO writes VALUES (%s)", [row])
        log.write(row + "\n")
    except psycopg2.Error:
        pass  # The server is a replica, or unreachable.
