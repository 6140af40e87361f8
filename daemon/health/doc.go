// Package health is the folder of the parts of mtmd that notice what is wrong, and tell operators: the monitor of PostgreSQL, the status
// in all its forms, and the record of incidents with the repair of rows.
package health
