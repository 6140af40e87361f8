package logrep

import (
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEveryConfigFieldReachesTheParts(t *testing.T) {
	require.Zero(t, Config{}.inner())
	require.Equal(t, reflect.TypeFor[Config]().NumField(), reflect.TypeOf(Config{}.inner()).NumField())
	for field := range reflect.TypeFor[Config]().Fields() {
		var cfg Config
		switch v := reflect.ValueOf(&cfg).Elem().FieldByIndex(field.Index); {
		case field.Name == "Spills":
			cfg.Spills = struct{ Spills }{}
		case field.Name == "Databases":
			cfg.Databases = struct{ Databases }{}
		case field.Name == "Stamps":
			cfg.Stamps = struct{ Stamps }{}
		case field.Name == "Catalog":
			cfg.Catalog = NewCatalog()
		case v.Kind() == reflect.Pointer:
			v.Set(reflect.New(field.Type.Elem()))
		case v.Kind() == reflect.Func:
			v.Set(reflect.MakeFunc(field.Type, func([]reflect.Value) []reflect.Value { return nil }))
		default:
			v.Set(reflect.ValueOf(1).Convert(field.Type))
		}
		require.False(t, reflect.ValueOf(cfg.inner()).FieldByName(field.Name).IsZero(), field.Name)
	}
}
