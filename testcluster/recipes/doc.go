// Package recipes tests the manual on real clusters. Most tests run the sh blocks of one section of the operators' pages. It has tests only.
//
// The blocks are changed in these ways, besides those that a test names:
//
//   - db1, db2 and so on, with the ports 5432, 5433, 7433 and 8433, become the loopback addresses of that node;
//   - after a comment "# on db2", /var/lib/postgresql/15/main, /var/lib/mtm and /etc/mtm are the directories of that node,
//     and a client without a host reaches its PostgreSQL;
//   - systemctl starts, stops, restarts and reloads the processes of that node;
//   - sudo changes the user only to postgres, and only if the test runs as root.
package recipes
