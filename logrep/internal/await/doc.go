// Package await has the waits that the packages of logrep share: a sleep that a context ends, backoff, and wake-up signals.
package await
