package pgversion

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestAdvised(t *testing.T) {
	for has, want := range map[string]string{
		"15.18 (Debian 15.18-1)": "15.20", "15.20": "15.20", "15.21": "15.21", "17beta1": "17.12", "18.6": "18.7", "19rc1": "19.0", "": "0.0",
	} {
		assert.Equal(t, want, Parse(has).Advised().String())
	}
}
