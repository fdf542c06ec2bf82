package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/wherry-project/wherry/internal/testbed"
)

const (
	backupFiles, backupBytes = 20_000, 2 << 30
	backupRounds             = 3
)

// backup measures the nightly backup of a large volume, in turn with bare restic on a directory with the same content.
func (b *bench) backup(ctx context.Context) error {
	t := &table{
		title: "A backup after 1 % of the files has changed",
		about: fmt.Sprintf("2 GiB of random data in %d files; the repositories are directories on the node. The time is that of "+
			"`wherry backup now CLAIM`, and of `restic backup` with its cache. A writer appends to a file every 10 ms, and its longest "+
			"wait is the pause; without a writer, the pause is what the node reports. Medians of %d rounds.", backupFiles, backupRounds),
		head: []string{"", "Wherry", "restic", "ratio", "sent", "pause"},
	}
	for _, system := range []string{"ext4", "xfs"} {
		d, err := b.newBed(ctx, 1, 1, b.bin)
		if err != nil {
			return err
		}
		if err := errors.Join(d.backupsOn(ctx, system, t), d.close(ctx)); err != nil {
			return err
		}
	}
	b.out.show(t)
	return nil
}

// backupScene has the paths of a measurement, as this process sees them.
type backupScene struct {
	*bed
	volume, plain string
	rounds        int
}

func (d *bed) shell(ctx context.Context, host, script string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Minute)
	defer cancel()
	out, err := d.Exec(ctx, host, "bash", "-ec", "export RESTIC_PASSWORD=x RESTIC_REPOSITORY=/var/bare RESTIC_CACHE_DIR=/var/cache; "+
		script)
	return strings.TrimSpace(out), err
}

// backupsOn adds the rows for a node whose volumes are on a file system.
func (d *bed) backupsOn(ctx context.Context, system string, t *table) error {
	_, err := d.shell(ctx, "n1", fmt.Sprintf("truncate -s 8G /var/disk; mkfs.%s -q /var/disk; mount -o loop /var/disk %s; "+
		"mkdir %[2]s/{volumes,new,trash} /var/usb; restic init", system, volumeDir))
	if err != nil {
		return err
	}
	w, err := d.watchPods(ctx)
	if err != nil {
		return err
	}
	defer w.stop()
	if _, err := w.startClaim(ctx, "data", "3Gi"); err != nil {
		return err
	}
	mounted, err1 := d.shell(ctx, "n1", `grep '^/dev/loop' /proc/self/mounts | cut -d' ' -f2 | grep -m1 pvc-`)
	_, err2 := d.shell(ctx, testbed.Client, "wherry -n kube-system create configmap wherry --from-literal=backup-retention=false; "+
		"wherry backup configure n1:/var/usb --passphrase-file - <<<x")
	pid, err3 := d.Pid(ctx, "n1")
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	root := fmt.Sprintf("/proc/%d/root", pid)
	s := &backupScene{bed: d, volume: root + mounted, plain: root + volumeDir + "/plain"}
	if _, err := s.round(ctx, 1, false); err != nil {
		return err
	}
	for _, writer := range []bool{false, true} {
		var columns [4][]float64
		for range backupRounds {
			figures, err := s.round(ctx, 100, writer)
			if err != nil {
				return err
			}
			for i, f := range figures {
				columns[i] = append(columns[i], f)
			}
		}
		own, bare, sent, pause := median(columns[0]), median(columns[1]), 100*median(columns[2])/backupBytes, median(columns[3])
		t.add(system+map[bool]string{true: ", with a writer"}[writer], fmt.Sprintf("%.1f s", own), fmt.Sprintf("%.1f s", bare),
			fmt.Sprintf("%.2f ", own/bare)+goal(own/bare <= 1.5, "≤ 1.5"), fmt.Sprintf("%.1f %% ", sent)+goal(sent <= 3, "≤ 3 %"),
			fmt.Sprintf("%.2f s ", pause)+goal(pause <= 2, "≤ 2 s"))
	}
	return nil
}

// round rewrites every nth file, and returns the seconds of both backups, the bytes sent, and the seconds of the pause.
func (s *backupScene) round(ctx context.Context, nth int, writer bool) (figures [4]float64, err error) {
	content := make([]byte, backupBytes/backupFiles)
	for i := s.rounds % nth; i < backupFiles; i += nth {
		rand.Read(content)
		for _, top := range []string{s.volume, s.plain} {
			dir := fmt.Sprint(top, "/", i/100)
			if err := cmp.Or(os.MkdirAll(dir, 0o700), os.WriteFile(fmt.Sprint(dir, "/", i), content, 0o600)); err != nil {
				return figures, err
			}
		}
	}
	s.rounds++
	run := func(host, script string) (out string, seconds float64) {
		began := time.Now()
		if err == nil {
			out, err = s.shell(ctx, host, script)
		}
		return out, time.Since(began).Seconds()
	}
	run(testbed.Client, "sync; sync; wherry backup now cluster") // or it would run by itself during the measurement
	before, _ := run("n1", "du -cb /var/usb/*_data_* 2>/dev/null | tail -n 1 | cut -f1")
	_, figures[1] = run("n1", "restic backup -q "+volumeDir+"/plain")
	writing, stop := context.WithCancel(ctx)
	var group errgroup.Group
	group.Go(func() error {
		for writer && pause(writing, 10*time.Millisecond) == nil {
			began := time.Now()
			f, err := os.OpenFile(s.volume+"/log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
			if err == nil {
				_, err = f.WriteString("line\n")
			}
			if err = errors.Join(err, f.Close()); err != nil {
				return err
			}
			figures[3] = max(figures[3], time.Since(began).Seconds())
		}
		return nil
	})
	said, took := run(testbed.Client, "wherry backup now data -n "+podNamespace)
	stop()
	failed := group.Wait()
	sent, _ := run("n1", "echo $(($(du -sb /var/usb/*_data_* | cut -f1) - "+before+"))")
	if err = cmp.Or(err, failed); err != nil {
		return figures, err
	}
	reported, failed := time.ParseDuration(said[strings.LastIndexByte(said, ' ')+1:])
	figures[0], figures[3] = took, cmp.Or(figures[3], reported.Seconds())
	figures[2], err = strconv.ParseFloat(sent, 64)
	return figures, cmp.Or(err, failed)
}
