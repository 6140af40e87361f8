// Package units reads durations, sizes and switches as operators write them, in Go's notation or in PostgreSQL's.
// mtmd and mtmctl share it, so that a value means the same in a file, in the environment and in a flag. It also writes counts.
package units

import (
	"errors"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// The errors complete a sentence that names the setting and its value.
var (
	errDuration = errors.New("it must be a duration with its unit, such as 50ms, 10s, 30min, 2h or 1d")
	errTooLong  = errors.New("it must be a duration below 292 years")
	errSize     = errors.New("it must be a number above 0 with kB, MB, GB or TB (or KiB, MiB, GiB, TiB)")
	errBool     = errors.New("it must be true or false (or on, off, yes, no)")
)

// quantity matches a number and its unit at the start of a text.
var quantity = regexp.MustCompile(`^(\d+\.?\d*|\.\d+)\s*(\pL+)\s*`)

const day = 24 * time.Hour

var timeUnits = map[string]time.Duration{
	"ns": time.Nanosecond, "us": time.Microsecond, "µs": time.Microsecond, "ms": time.Millisecond, "msec": time.Millisecond,
	"s": time.Second, "sec": time.Second, "secs": time.Second, "second": time.Second, "seconds": time.Second,
	"m": time.Minute, "min": time.Minute, "mins": time.Minute, "minute": time.Minute, "minutes": time.Minute,
	"h": time.Hour, "hr": time.Hour, "hour": time.Hour, "hours": time.Hour,
	"d": day, "day": day, "days": day, "w": 7 * day, "week": 7 * day, "weeks": 7 * day,
}

// ParseDuration reads what time.ParseDuration reads, and also "30min", "1d" or "1 day 12 hours". A day has 24 hours.
// Only 0 may stand without a unit.
func ParseDuration(text string) (time.Duration, error) {
	text = strings.TrimSpace(text)
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	rest, negative := strings.CutPrefix(text, "-")
	var sum time.Duration
	for {
		m := quantity.FindStringSubmatch(rest)
		if m == nil || m[2] == "M" { // a month to systemd
			return 0, errDuration
		}
		unit, known := timeUnits[strings.ToLower(m[2])]
		if !known {
			return 0, errDuration
		}
		term, fits := multiply(m[1], int64(unit))
		if sum += time.Duration(term); !fits || sum < 0 {
			return 0, errTooLong
		}
		if rest = rest[len(m[0]):]; rest == "" {
			break
		}
	}
	if negative {
		sum = -sum
	}
	return sum, nil
}

// ParseSize reads a number of bytes above 0, such as "16GB", "16GiB" or "1.5 g". As in PostgreSQL, all units are powers of 1024.
func ParseSize(text string) (int64, error) {
	text = strings.TrimPrefix(strings.TrimSpace(text), "+")
	m := quantity.FindStringSubmatch(text)
	if m == nil || m[0] != text {
		return 0, errSize
	}
	unit := strings.ToLower(m[2])
	power := 1 + strings.IndexByte("kmgt", unit[0])
	if suffix := unit[1:]; power == 0 || suffix != "" && suffix != "b" && suffix != "i" && suffix != "ib" {
		return 0, errSize
	}
	size, fits := multiply(m[1], 1<<(10*power))
	if !fits || size <= 0 || size >= 1<<62 {
		return 0, errSize
	}
	return size, nil
}

// multiply scales a decimal number, and reports whether the product fits.
func multiply(number string, unit int64) (int64, bool) {
	n, err := strconv.ParseFloat(number, 64)
	product := math.Round(n * float64(unit))
	return int64(product), err == nil && product < 1<<63
}

// ParseBool reads what strconv.ParseBool reads, and on, off, yes and no, in any case.
func ParseBool(text string) (bool, error) {
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "true", "t", "on", "yes", "y", "1":
		return true, nil
	case "false", "f", "off", "no", "n", "0":
		return false, nil
	}
	return false, errBool
}
