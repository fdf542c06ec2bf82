package replicaworker

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/wherry-project/wherry/internal/node/replication"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

func TestTornRecord(t *testing.T) {
	path := filepath.Join(t.TempDir(), "records", handle)
	var stored storedRecord
	read := func() []byte {
		t.Helper()
		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return content
	}
	write := func(content []byte) {
		t.Helper()
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for epoch := uint64(1); epoch <= 3; epoch++ {
		next, err := stored.replace(path, "id", replicas.Record{Epoch: epoch})
		if got, loadErr := loadRecord(path); err != nil || loadErr != nil || got != next || got.Record.Epoch != epoch {
			t.Fatalf("epoch %d: loaded %+v, %v, %v", epoch, got, err, loadErr)
		}
		intact := read()
		torn := read()
		torn[next.Writes%2*slotSize+slotSize-1] = '\n' // still valid JSON
		write(torn)
		if got, err := loadRecord(path); epoch > 1 && (err != nil || got != stored) {
			t.Errorf("after a torn write, loaded %+v, %v; want %+v", got, err, stored)
		}
		write(intact)
		stored = next
	}
	write(make([]byte, 2*slotSize))
	if got, err := loadRecord(path); err == nil {
		t.Errorf("a damaged file gives %+v", got)
	}
}

func TestDamagedSessionStepsDown(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(sessionDir(dir, handle), 0o700); err != nil {
		t.Fatal(err)
	}
	if sessions, err := loadSessions(dir); err != nil || sessions[handle].Access != replication.Barred {
		t.Errorf("got %+v, %v", sessions, err)
	}
}
