package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/term"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// choice is the result of choosing among the recovery points of a claim. Its zero value means that there is no recovery point
// to choose.
type choice struct {
	// name is that of the recovery point, if there is no doubt.
	name string
	// ambiguity says why the user has to choose.
	ambiguity string
}

func ambiguous(format string, args ...any) choice {
	return choice{ambiguity: fmt.Sprintf(format, args...)}
}

const severalClaims = "several claims have had this name, and the later may have begun empty"

// chooseDeleted chooses among the data of deleted claims.
func (c *recoveryPoints) chooseDeleted() choice {
	candidates := c.ofDeletedClaims()
	if len(candidates) == 0 && len(c.unlisted) > 0 {
		return c.otherwise("node " + strings.Join(c.unlisted, " or ") + " may have the deleted data, but does not answer")
	}
	if len(candidates) == 0 {
		return c.otherwise("the trash has no deleted claim with this name")
	}
	last := candidates[0].deleted
	ofThirdVolume := func(d recoveryPoint) bool {
		return d.deleted == nil && !d.isOf(&last.PersistentVolume) && !d.isOf(c.present)
	}
	switch {
	case len(candidates) > 1:
		return ambiguous(severalClaims)
	case len(c.unlisted) > 0:
		return ambiguous("node %s may have another copy", strings.Join(c.unlisted, " or "))
	case slices.ContainsFunc(c.all, ofThirdVolume) && !claims.Chosen(&last.PersistentVolume):
		return ambiguous(severalClaims)
	case c.presentIsChosen() && c.present.Name != last.Name:
		return ambiguous("the claim's present data were brought back or imported")
	default:
		return choice{name: candidates[0].name}
	}
}

// chooseBackup chooses the newest backup.
func (c *recoveryPoints) chooseBackup() choice {
	if c.newestBackup == nil {
		return c.otherwise("it has no backup")
	}
	newest, _ := c.named(c.newestBackup.GetGeneration().GetId())
	replacedLater := func(d recoveryPoint) bool {
		return d.superseded == claims.ReplacedSuffix && !d.time.Before(newest.time)
	}
	ofOtherVolume := func(d recoveryPoint) bool { return d.deleted == nil && d.volume() != newest.volume() }
	switch {
	case c.present != nil && claims.TransferOf(c.present).Snapshot == newest.name: // the last restore again
		return choice{name: newest.name}
	case slices.ContainsFunc(c.all, replacedLater):
		return ambiguous("its data have been replaced since the newest backup")
	case newest.isOf(c.present) && c.presentIsChosen():
		return choice{name: newest.name}
	case len(c.ofDeletedClaims()) > 0:
		return ambiguous("a node still has the data of a deleted claim with this name, which may be newer")
	case slices.ContainsFunc(c.all, ofOtherVolume):
		return ambiguous(severalClaims)
	case !newest.isOf(c.present) && slices.Contains(c.unlisted, c.newestBackup.GetNode()):
		return ambiguous("node %s may have newer data", c.newestBackup.GetNode())
	default:
		return choice{name: newest.name}
	}
}

// chooseNewest chooses for the restore of a namespace: the data that the claim had when it was deleted, if
// they continue its newest backup, and otherwise that backup.
func (c *recoveryPoints) chooseNewest() choice {
	inTrash := c.chooseDeleted()
	if c.newestBackup == nil && len(c.ofDeletedClaims()) == 0 {
		return choice{}
	}
	if c.newestBackup == nil {
		return inTrash
	}
	if last, sure := c.named(inTrash.name); sure && c.continuesBackup(last) {
		return inTrash
	}
	return c.chooseBackup()
}

// continuesBackup reports whether a deleted volume has a later state of the data of the newest backup. A node
// can make up the description of a volume, so only the node that has made the backup counts.
func (c *recoveryPoints) continuesBackup(d recoveryPoint) bool {
	newest, _ := c.named(c.newestBackup.GetGeneration().GetId())
	volume := &d.deleted.PersistentVolume
	// Data that were brought back or imported have a new volume, of which there may be no backup yet.
	succeedsBackup := claims.Chosen(volume) && !newest.isOf(c.present)
	sameData := newest.isOf(volume) || succeedsBackup
	return sameData && d.deleted.Node == c.newestBackup.GetNode() && !d.time.Before(newest.time)
}

// presentIsNewer reports whether the claim has undeleted or imported data that no backup has yet.
func (c *recoveryPoints) presentIsNewer() bool {
	if c.presentLost || !c.presentIsChosen() || claims.TransferOf(c.present).Kind == claims.Restore {
		return false
	}
	return !slices.ContainsFunc(c.all, func(d recoveryPoint) bool { return d.isOf(c.present) })
}

func (c *recoveryPoints) presentIsChosen() bool { return c.present != nil && claims.Chosen(c.present) }

// otherwise is the choice if the wanted kind of recovery point is missing.
func (c *recoveryPoints) otherwise(ambiguity string) choice {
	if len(c.all) == 0 {
		return choice{}
	}
	return choice{ambiguity: ambiguity}
}

// errAmbiguous means that the user has to name a recovery point.
var errAmbiguous = errors.New("name the copy to use")

// option is a recovery point among which the user chooses.
type option struct{ name, about string }

// settle returns the name of the recovery point that the user wants for a claim.
func (r *restorer) settle(ctx context.Context, c *recoveryPoints, ambiguity string) (string, error) {
	users, err := r.volumes.ops().Users(ctx, r.flags.target(c.claim))
	if err != nil {
		return "", err
	}
	flags := r.flags
	flags.evict = flags.evict || len(users) > 0
	var options []option
	for _, d := range c.all {
		options = append(options, option{d.name, fmt.Sprintf("%s old, %s, %s", d.age(), size(d.bytes), c.describe(d))})
	}
	return r.askFor(ctx, "claim "+c.claim+": "+ambiguity, options, flags)
}

// askFor returns the name of the option that the user chooses. Without a terminal or a valid answer, its
// error has the command for each option, with flags.
func (r *restorer) askFor(ctx context.Context, ambiguity string, options []option, flags restoreFlags) (string, error) {
	var menu, commands strings.Builder
	for i, o := range options {
		fmt.Fprintf(&menu, "  %d) %s: %s\n", i+1, o.name, o.about)
		fmt.Fprintf(&commands, "\n  wherry -n %s %s%s --from %s   # %s",
			r.volumes.namespace, r.command, flags, o.name, o.about)
	}
	if r.ask != nil {
		answer, err := r.ask(ctx, fmt.Sprintf("%s\n%sWhich copy do you want? ", ambiguity, &menu))
		if err != nil {
			return "", err
		}
		for i, o := range options {
			if answer == o.name || answer == strconv.Itoa(i+1) {
				return o.name, nil
			}
		}
	}
	return "", fmt.Errorf("%s; %w:%s", ambiguity, errAmbiguous, &commands)
}

// asker returns a function that asks the user for a line, or nil without a terminal.
func (c *console) asker() func(ctx context.Context, question string) (string, error) {
	in, ok := c.In.(*os.File)
	if !ok || !term.IsTerminal(int(in.Fd())) {
		return nil
	}
	lines := bufio.NewScanner(in)
	return func(ctx context.Context, question string) (string, error) {
		fmt.Fprint(c.ErrOut, question)
		answer := make(chan string, 1)
		go func() { // a read of the terminal cannot be interrupted, and ends with the process
			lines.Scan()
			answer <- strings.TrimSpace(lines.Text())
		}()
		select {
		case line := <-answer:
			return line, nil
		case <-ctx.Done():
			return "", context.Cause(ctx)
		}
	}
}
