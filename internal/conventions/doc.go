// Package conventions has only tests. They check the rules of CONTRIBUTING.md on the whole tree, and the manual against the code.
package conventions
