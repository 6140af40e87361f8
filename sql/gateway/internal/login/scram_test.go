package login

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func initialResponse(mechanism, text string) []byte {
	return fmt.Appendf(nil, "%s\x00\x00\x00\x00%c%s", mechanism, len(text), text)
}

func TestSCRAMRefusesAnotherChannel(t *testing.T) {
	const proof = ",r=nonce,p=AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="
	b := &scramBridge{keys: parseSCRAMKeys(""), binding: []byte("ours")}
	_, e := b.clientFirst(initialResponse(scramPlain, "y,,n=,r=n"))
	require.ErrorContains(t, e, "negotiation error")
	_, e = b.clientFirst(initialResponse(scramPlus, "n,,n=,r=n"))
	require.ErrorContains(t, e, "malformed")
	_, e = b.clientFirst(initialResponse(scramPlus, boundToCert+"n=,r=n"))
	require.Nil(t, e)
	for _, channel := range []string{"biws", "cD10bHMtc2VydmVyLWVuZC1wb2ludCwsdGhlaXJz"} { // none, and "theirs"
		_, e = b.clientFinal([]byte("c=" + channel + proof))
		require.ErrorContains(t, e, "binding check failed")
	}
	_, e = b.clientFinal([]byte("c=cD10bHMtc2VydmVyLWVuZC1wb2ludCwsb3Vycw==" + proof))
	require.Nil(t, e)
	_, err := b.serverFinal([]byte("v=AAAA"))
	require.Error(t, err, "a server that does not know the password is not vouched for")
}

func FuzzSCRAM(f *testing.F) {
	f.Add("SCRAM-SHA-256$4096:c2FsdA==$a:b", initialResponse(scramPlain, "n,,n=,r=n"), []byte("c=biws,r=n,p=AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="))
	f.Fuzz(func(t *testing.T, secret string, first, final []byte) {
		b := &scramBridge{keys: parseSCRAMKeys(secret), binding: []byte("ours")}
		if out, e := b.clientFirst(first); e == nil {
			require.Contains(t, string(out), unbound)
		}
		if out, e := b.clientFinal(final); e == nil {
			require.Equal(t, "c=biws,", string(out[:7]))
		}
	})
}
