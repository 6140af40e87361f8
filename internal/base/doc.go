// Package base holds no code. The packages below it are the helpers that every layer may import, such as retry, remote and sqltoken. They import
// nothing of mtm but the top package and each other. The other folders of internal, except pgconf, are the daemon's top layer.
package base
