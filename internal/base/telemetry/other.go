//go:build !linux

package telemetry

import "os"

func isJournal(*os.File, string) bool { return false }
