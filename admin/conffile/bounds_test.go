package conffile

import (
	"strings"
	"testing"

	"github.com/pelletier/go-toml/v2"
	"github.com/stretchr/testify/require"
)

// values end where a careless reader would see a string go on.
var values = []string{`"\""`, `"\\"`, `'\'`, `"#"`, `"'"`, `""`, `"""a""""`, `"""\"""\\"""`, "'''\n#'''''", "1 # '''\n", "\"\"\"\\\n\"\"\""}

func TestStringsAndCommentsDoNotCount(t *testing.T) {
	many := strings.Repeat(marks, maxMarks)
	for _, quote := range []string{`"`, `'`, `"""`, `'''`} {
		_, err := checkStructure("a = " + quote + many + quote + " # " + many)
		require.NoError(t, err, quote)
	}
}

// Whatever TOML takes for a value, the nesting behind it counts.
func FuzzCheck(f *testing.F) {
	for _, value := range values {
		f.Add(value)
	}
	f.Fuzz(func(t *testing.T, value string) {
		text := "a = [" + value + ", " + strings.Repeat("[", maxMarks) + strings.Repeat("]", maxMarks+1)
		var document map[string]any
		if _, err := checkStructure(text); err == nil && toml.Unmarshal([]byte(text), &document) == nil {
			list, _ := document["a"].([]any)
			depth := 0
			for ; len(list) > 0; depth++ {
				list, _ = list[len(list)-1].([]any)
			}
			require.Less(t, depth, maxMarks)
		}
	})
}
