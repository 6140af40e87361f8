package setup

import (
	"context"
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/xdg-go/stringprep"
	"golang.org/x/text/unicode/norm"

	"mtm/internal/mtm"
)

// PostgreSQL's defaults for a SCRAM secret.
const (
	scramIterations = 4096
	scramSaltSize   = 16
)

var scramSecretStart = regexp.MustCompile(`^SCRAM-SHA-256\$(\d+):([^$]+)\$`)

// planRole creates mtmd's role. One that exists is never changed, since others may use it. fromBundle says that the operator has not chosen the password.
func (pg *postgres) planRole(ctx context.Context, fromBundle bool) error {
	name, password := pgx.Identifier{pg.mtmd.User}.Sanitize(), pg.mtmd.Password
	var able bool
	var stored string
	err := pg.conn.QueryRow(ctx, `SELECT rolsuper AND rolcanlogin, coalesce(rolpassword, '') FROM pg_authid WHERE rolname = $1`, pg.mtmd.User).Scan(&able, &stored)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
	case err != nil:
		return err
	case !able:
		return refuse("role %s exists, but mtmd needs a superuser: run ALTER ROLE %[1]s SUPERUSER LOGIN, or name another role in mtmd's setting postgres", name)
	case (fromBundle || password != "" && scramSecretStart.MatchString(stored)) && !isPassword(stored, password):
		return refuse("role %s exists with another password: change it with psql's \\password, or put the right one into mtmd's setting postgres", name)
	default:
		return nil
	}
	if password == "" {
		return refuse("role %s does not exist, and mtmd's setting postgres has no password to create it with: add one", name)
	}
	secret, err := newSecret(password)
	if err != nil {
		return err
	}
	create := "CREATE ROLE " + name + " SUPERUSER LOGIN PASSWORD "
	pg.add(KindSQL, "PostgreSQL", create+"'********'", pg.exec(create+mtm.QuoteLiteral(secret)))
	return nil
}

// SetPassword changes the password of an existing role on the server of conn, a superuser's. The server never sees the password itself.
func SetPassword(ctx context.Context, conn *pgx.Conn, role, password string) error {
	secret, err := newSecret(password)
	if err == nil {
		_, err = conn.Exec(ctx, "ALTER ROLE "+pgx.Identifier{role}.Sanitize()+" PASSWORD "+mtm.QuoteLiteral(secret))
	}
	return err
}

// newSecret is the SCRAM secret of a password, with a random salt.
func newSecret(password string) (string, error) {
	salt := make([]byte, scramSaltSize)
	_, _ = rand.Read(salt)
	return scramSecret(password, salt, scramIterations)
}

// isPassword reports whether stored is a SCRAM secret of password.
func isPassword(stored, password string) bool {
	parts := scramSecretStart.FindStringSubmatch(stored)
	if parts == nil {
		return false
	}
	iterations, _ := strconv.Atoi(parts[1])
	salt, _ := base64.StdEncoding.DecodeString(parts[2])
	secret, err := scramSecret(password, salt, iterations)
	return err == nil && secret == stored
}

// scramSecret is what pg_authid stores for a password (RFC 5803). Sending it instead keeps the password out of the server's log.
func scramSecret(password string, salt []byte, iterations int) (string, error) {
	salted, err := pbkdf2.Key(sha256.New, saslPrep(password), salt, iterations, sha256.Size)
	if err != nil {
		return "", err
	}
	key := func(purpose string) []byte {
		mac := hmac.New(sha256.New, salted)
		mac.Write([]byte(purpose))
		return mac.Sum(nil)
	}
	storedKey, encode := sha256.Sum256(key("Client Key")), base64.StdEncoding.EncodeToString
	return fmt.Sprintf("SCRAM-SHA-256$%d:%s$%s:%s", iterations, encode(salt), encode(storedKey[:]), encode(key("Server Key"))), nil
}

// saslPrep is SASLprep (RFC 4013) as PostgreSQL and its clients apply it. They take U+200B for a space, look for prohibited characters
// before they normalize, and leave a password as it is if they cannot prepare it.
func saslPrep(password string) string {
	profile := stringprep.SASLprep
	profile.Normalize = false
	mapped, err := profile.Prepare(strings.ReplaceAll(password, "\u200b", " "))
	if err != nil || mapped == "" {
		return password
	}
	return norm.NFKC.String(mapped)
}
