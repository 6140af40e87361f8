// Package conffile is the one reader of mtmd's settings: of mtmd.toml, the MTM_ variables and the flags. mtmd, mtm-referee and mtmctl setup
// share it.
//
// Each setting has a kind, such as a duration or an address to listen on. A value of another kind is an error that says where the value
// is, also if another source overrides it. Nothing is dropped or converted silently. No error quotes a line, which may hold a password.
package conffile
