package dmq

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMarkOfAReplacedNodeIsOlder(t *testing.T) {
	founder, second, third := "FOUNDER", NewMarkID(9), NewMarkID(10)
	for name, c := range map[string]struct {
		comes, known Mark
		older        bool
	}{
		"first contact":           {Mark{founder, 1}, Mark{}, false},
		"restarted":               {Mark{second, 5}, Mark{second, 5}, false},
		"restored":                {Mark{second, 4}, Mark{second, 5}, true},
		"replaces a founder":      {Mark{second, 1}, Mark{founder, 500}, false},
		"replaces a copy":         {Mark{third, 1}, Mark{second, 500}, false},
		"second attempt":          {Mark{NewMarkID(9), 1}, Mark{second, 500}, false},
		"replaced founder":        {Mark{founder, 500}, Mark{second, 1}, true},
		"replaced copy":           {Mark{second, 500}, Mark{third, 1}, true},
		"a release without marks": {Mark{}, Mark{third, 1}, false},
	} {
		require.Equal(t, c.older, c.comes.olderThan(c.known), name)
	}
}
