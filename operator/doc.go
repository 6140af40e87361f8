// Package operator is the folder of the operator's procedures, which mtmctl runs and mtmd never imports. What both programs need is in
// [mtm/admin].
package operator
