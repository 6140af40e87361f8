// Package fault lets tests inject faults into a running mtmd: a kill at a named step, a bad disk, a wrong clock.
// It does nothing unless MTM_FAIL_AT or MTM_FAULT_DISK is set.
package fault
