package localpg

// LoginHint is the way out when PostgreSQL refuses a new session of mtmd.
const LoginHint = "If the password of mtmd's role was changed, put the new one into the setting postgres or its password file, and restart mtmd. " +
	"Else check pg_hba.conf, the role and max_connections."
