# The test puts the connection and the function transact of drivers.md before this. The argument is the URL of another node.
import subprocess, sys

attempts = 0

def add(conn):
    global attempts
    attempts += 1
    conn.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
    (n,) = conn.execute("SELECT n FROM tally").fetchone()
    if attempts == 1:
        subprocess.run(["psql", "-qc", "UPDATE tally SET n = n + 1", sys.argv[1]], check=True)
    conn.execute("UPDATE tally SET n = %s", (n + 10,))

transact(conn, add)
print("attempts:", attempts)
