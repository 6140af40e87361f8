// Package logkey names the log attributes that the packages of logrep share.
package logkey
