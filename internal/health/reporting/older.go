package reporting

import (
	"bytes"
	"encoding/json"

	"mtm/internal/base/public"
	"mtm/internal/cluster/overview"
)

// publicOf takes the errors out of another node's status and events, unless the status says that they are public already.
func publicOf(status json.RawMessage, events []overview.Event) (json.RawMessage, []overview.Event) {
	var fields map[string]any
	in := json.NewDecoder(bytes.NewReader(status))
	in.UseNumber()
	if in.Decode(&fields) != nil {
		return nil, nil
	}
	if marked, _ := fields["public_errors"].(bool); marked {
		return status, events
	}
	for i, e := range events {
		events[i].Message = public.Older(e.Message)
	}
	status, _ = json.Marshal(publicTexts(fields)) // it was JSON
	return status, events
}

func publicTexts(value any) any {
	switch v := value.(type) {
	case string:
		return public.Older(v)
	case []any:
		for i := range v {
			v[i] = publicTexts(v[i])
		}
	case map[string]any:
		for key := range v {
			v[key] = publicTexts(v[key])
		}
	}
	return value
}
