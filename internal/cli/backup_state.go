package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"
	"k8s.io/client-go/dynamic"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// maxObjectMessage limits one message with an object, in bytes.
const maxObjectMessage = 64 << 20

// objectsUpTo begins the name of a backup of a namespace's objects, which ends with the time up to which
// backups count.
const objectsUpTo = "objects@"

// namespaceBackup is a namespace as a backup of the cluster's state has it.
type namespaceBackup struct {
	// time is that of the backup, in RFC 3339.
	time *timestamppb.Timestamp
	// objects begins with the namespace, and has the order of creation.
	objects []*backupObject
	// unserved has the resources whose objects are left out.
	unserved []string
}

// chooseState returns the backup of the namespace that the flags select, or else the newest. If the namespace
// in that backup was created anew and lacks something of its predecessor, the user has to choose.
func (r *restorer) chooseState(ctx context.Context, client dynamic.Interface) (*namespaceBackup, error) {
	for _, name := range r.flags.from {
		if at, named := strings.CutPrefix(name, objectsUpTo); named {
			return r.readState(ctx, client, at)
		}
	}
	newest, err := r.readState(ctx, client, r.flags.at)
	if err != nil || r.flags.at != "" {
		return newest, err
	}
	created := newest.objects[0].former.GetCreationTimestamp().Time
	if time.Since(created) > claims.KeepDeleted { // the search reads every older backup
		return newest, nil
	}
	before := created.Add(-time.Second).UTC().Format(time.RFC3339)
	earlier, err := r.readState(ctx, client, before)
	if errors.Is(err, apierr.ErrNotFound) { // no backup has a predecessor
		return newest, nil
	}
	now := time.Now().UTC().Format(time.RFC3339)
	if err != nil {
		return nil, fmt.Errorf("look for an earlier namespace with this name: %w; `--from %s%s` uses the newest backup "+
			"without that check", err, objectsUpTo, now)
	}
	missing := slices.IndexFunc(earlier.objects, func(o *backupObject) bool { return !newest.has(o) })
	if missing < 0 {
		return newest, nil
	}
	options := []option{
		newest.option(now, "after it was created again"),
		earlier.option(before, "before its deletion"),
	}
	ambiguity := fmt.Sprintf("namespace %s: it was deleted and created again, and its newest backup lacks the former %v",
		r.volumes.namespace, earlier.objects[missing])
	name, err := r.askFor(ctx, ambiguity, options, r.flags)
	if err != nil {
		return nil, err
	}
	if name == options[0].name {
		return newest, nil
	}
	return earlier, nil
}

func (s *namespaceBackup) option(upTo, when string) option {
	return option{objectsUpTo + upTo, fmt.Sprintf("%s old, %d objects, %s", report.Age(s.time), len(s.objects), when)}
}

// has reports whether the state has an object with the name of o. A Secret must have the same data, since it
// may have been generated anew.
func (s *namespaceBackup) has(o *backupObject) bool {
	return slices.ContainsFunc(s.objects, func(own *backupObject) bool {
		if own.String() != o.String() {
			return false
		}
		return o.GetKind() != "Secret" || reflect.DeepEqual(own.Object["data"], o.Object["data"])
	})
}

// readState reads the last backup of the namespace up to a time, which may be empty.
func (r *restorer) readState(ctx context.Context, client dynamic.Interface, at string) (*namespaceBackup, error) {
	latest, err := parseTimestamp(at)
	if err != nil {
		return nil, err
	}
	request := &wherryv1.ReadNamespaceRequest{Namespace: r.volumes.namespace, LatestTime: latest}
	stream, err := r.backups.ReadNamespace(ctx, request, grpc.MaxCallRecvMsgSize(maxObjectMessage))
	if err != nil {
		return nil, err
	}
	state := &namespaceBackup{}
	for {
		message, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		if err := state.add(message, client); err != nil {
			return nil, err
		}
	}
	slices.SortStableFunc(state.objects, func(a, b *backupObject) int { return rank(a.GetKind()) - rank(b.GetKind()) })
	if len(state.objects) == 0 || state.objects[0].GetKind() != "Namespace" {
		return nil, fmt.Errorf("the backup does not have namespace %s", r.volumes.namespace)
	}
	return state, nil
}

func (s *namespaceBackup) add(message *wherryv1.ReadNamespaceResponse, client dynamic.Interface) error {
	s.time = message.GetBackupTime()
	if strings.HasSuffix(message.GetResource(), ".internal.wherry") { // the cluster keeps these records itself
		return nil
	}
	if len(message.GetObjectJson()) == 0 {
		s.unserved = slices.Compact(append(s.unserved, message.GetResource()))
		return nil
	}
	o, err := decodeBackupObject(message, client)
	if err == nil && !derived(o.former) {
		s.objects = append(s.objects, o)
	}
	return err
}
