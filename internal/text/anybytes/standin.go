package anybytes

import (
	"encoding/json"
	"reflect"
	"strings"
	"unicode/utf8"
)

// The stand-in of byte b is standIns + b. Only bytes from 0x80 on have one.
const standIns, firstStandIn = 0x10FF00, standIns + 0x80

// hide makes text UTF-8.
func hide(text string) string {
	var out strings.Builder
	for len(text) > 0 {
		r, size := utf8.DecodeRuneInString(text)
		if r >= firstStandIn || r == utf8.RuneError && size == 1 {
			for _, b := range []byte(text[:size]) {
				out.WriteRune(standIns + rune(b))
			}
		} else {
			out.WriteString(text[:size])
		}
		text = text[size:]
	}
	return out.String()
}

// restore undoes hide.
func restore(text string) string {
	var out strings.Builder
	for len(text) > 0 {
		r, size := utf8.DecodeRuneInString(text)
		if r >= firstStandIn {
			out.WriteByte(byte(r - standIns))
		} else {
			out.WriteString(text[:size])
		}
		text = text[size:]
	}
	return out.String()
}

// changed returns a copy of v in which change was applied to every text.
func changed(v reflect.Value, change func(string) string) reflect.Value {
	clone := reflect.New(v.Type()).Elem()
	clone.Set(v)
	changeTexts(clone, change)
	return clone
}

// changeTexts applies change to the exported texts of v, which is addressable. It replaces what v refers to by copies.
func changeTexts(v reflect.Value, change func(string) string) {
	switch kind := v.Kind(); {
	case kind == reflect.Struct: // the fields of an embedded struct can be set even if it cannot
		for i := range v.NumField() {
			if f := v.Type().Field(i); (f.IsExported() || f.Anonymous) && f.Tag.Get("json") != "-" {
				changeTexts(v.Field(i), change)
			}
		}
	case !v.CanSet() || v.IsZero():
	case kind == reflect.String:
		v.SetString(change(v.String()))
	case v.Type() == reflect.TypeFor[json.RawMessage]():
		v.SetBytes([]byte(change(string(v.Bytes()))))
	case kind == reflect.Pointer:
		v.Set(changed(v.Elem(), change).Addr())
	case kind == reflect.Interface:
		v.Set(changed(v.Elem(), change))
	case kind == reflect.Map:
		clone := reflect.MakeMapWithSize(v.Type(), v.Len())
		for key, value := range v.Seq2() {
			clone.SetMapIndex(changed(key, change), changed(value, change))
		}
		v.Set(clone)
	case kind == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8:
		v.Set(reflect.AppendSlice(reflect.MakeSlice(v.Type(), 0, v.Len()), v))
		fallthrough
	case kind == reflect.Array:
		for i := range v.Len() {
			changeTexts(v.Index(i), change)
		}
	}
}

// Hide makes all texts of the value that p points to UTF-8.
func Hide(p any) { changeTexts(reflect.ValueOf(p).Elem(), hide) }

// Restore undoes Hide.
func Restore(p any) { changeTexts(reflect.ValueOf(p).Elem(), restore) }

// Decode has decode, which knows only UTF-8, read a text format with any bytes. into is a pointer.
func Decode(data []byte, into any, decode func([]byte, any) error) error {
	if utf8.Valid(data) {
		return decode(data, into)
	}
	Hide(into) // what it has already
	defer Restore(into)
	return decode([]byte(hide(string(data))), into)
}
