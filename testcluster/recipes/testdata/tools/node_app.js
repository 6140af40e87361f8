// The test puts the pool and the function transact of drivers.md before this. The argument is the URL of another node.
let attempts = 0;

transact(async (client) => {
  await client.query('SET TRANSACTION ISOLATION LEVEL REPEATABLE READ');
  const { rows } = await client.query('SELECT n FROM tally');
  if (++attempts === 1) require('child_process').execFileSync('psql', ['-qc', 'UPDATE tally SET n = n + 1', process.argv[2]]);
  await client.query('UPDATE tally SET n = $1', [rows[0].n + 10]);
}).then(() => {
  console.log('attempts:', attempts);
  return pool.end();
});
