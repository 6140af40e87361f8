// Package config checks that the settings of mtmd, as conffile has read them, fit together, and reads the files that they name.
// Only package main imports it; every other part gets the few settings that it needs in a Config of its own.
package config
