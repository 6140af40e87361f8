// Package config reads and checks the settings of mtmd: the TOML file, the environment and the flags.
// Only package main imports it; every other part gets the few settings that it needs in a Config of its own.
package config
