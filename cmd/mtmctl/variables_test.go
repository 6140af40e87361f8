package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestUnknownVariableOnlyWarns(t *testing.T) {
	t.Setenv("MTM_CERTDIR", "/certs")
	t.Setenv("MTM_HBA_FILE", "/rules")
	code, out, errOut := mtmctl(t, "version")
	require.Equal(t, exitOK, code)
	require.NotContains(t, out, "MTM_")
	require.Contains(t, errOut, "variable=MTM_CERTDIR nearest=MTM_CERT_DIR")
	require.NotContains(t, errOut, "MTM_HBA_FILE")
}
