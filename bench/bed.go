package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// podImage is available on every node of a bed.
const podImage = "bench.test/hello:1"

const protobufMedia = "application/vnd.kubernetes.protobuf"

// bed is a cluster in a testbed, with connections to it.
type bed struct {
	*testbed.Testbed
	name, dir string
	kube      *kubernetes.Clientset
	conns     map[string]*grpc.ClientConn // by member
}

// bed returns the cluster with these numbers of hosts, and creates it at the first
// call.
func (b *bench) bed(ctx context.Context, members, nodes int) (*bed, error) {
	key := [2]int{members, nodes}
	if d := b.beds[key]; d != nil {
		return d, nil
	}
	d, err := b.newBed(ctx, members, nodes, b.bin)
	if err != nil {
		return nil, fmt.Errorf("cluster of %d members and %d nodes: %w", members, nodes, err)
	}
	b.beds[key] = d
	return d, nil
}

// closeBeds removes all testbeds.
func (b *bench) closeBeds(ctx context.Context) error {
	var err error
	for _, d := range b.beds {
		err = errors.Join(err, d.close(ctx))
	}
	clear(b.beds)
	return err
}

// newBed creates a cluster with these numbers of hosts from the programs in a
// directory.
func (b *bench) newBed(ctx context.Context, members, nodes int, bin string) (*bed, error) {
	d, err := b.newBedWith(ctx, testbed.Options{Bin: bin, Members: members, Nodes: nodes, NodeConfig: "max-pods: 250\n"})
	if err != nil {
		return nil, err
	}
	if err := d.loadImage(ctx); err != nil {
		return nil, errors.Join(err, d.close(ctx))
	}
	return d, nil
}

// newBedWith creates a cluster in a testbed of its own. It sets the name and directory.
func (b *bench) newBedWith(ctx context.Context, o testbed.Options) (_ *bed, err error) {
	d := &bed{name: fmt.Sprintf("bench%d%d", o.Members, o.Nodes), conns: map[string]*grpc.ClientConn{}}
	if d.dir, err = os.MkdirTemp(b.dir, "bed-"); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, d.close(ctx))
		}
	}()
	o.Name = d.name
	o.Dir = d.dir
	if d.Testbed, err = testbed.Up(ctx, o); err != nil {
		return nil, err
	}
	machines, err := d.Machines()
	if err != nil {
		return nil, err
	}
	for _, m := range machines {
		if m.Role != testbed.RoleMember {
			continue
		}
		if d.conns[m.Name], err = d.dial(m); err != nil {
			return nil, err
		}
	}
	config, err := d.RESTConfig(testbed.Client, "")
	if err != nil {
		return nil, err
	}
	config.ContentType = protobufMedia
	config.AcceptContentTypes = protobufMedia
	d.kube, err = kubernetes.NewForConfig(config)
	return d, err
}

func (d *bed) loadImage(ctx context.Context) error {
	image, err := testimage.Hello()
	if err != nil {
		return err
	}
	return d.importImage(ctx, podImage, image)
}

func (d *bed) importImage(ctx context.Context, name string, image *testimage.Image) error {
	file := filepath.Join(d.dir, "image.tar")
	if err := testimage.WriteFile(file, testimage.WriteOCI, map[string]*testimage.Image{name: image}); err != nil {
		return err
	}
	return errors.Join(d.Load(ctx, file), os.Remove(file))
}

// dial opens a gRPC connection to a member as the administrator, from the member's own host.
func (d *bed) dial(m testbed.Machine) (*grpc.ClientConn, error) {
	config, err := d.RESTConfig(testbed.Client, "")
	if err != nil {
		return nil, err
	}
	tls, err := rest.TLSConfigFor(config)
	if err != nil {
		return nil, err
	}
	tls.ServerName = testbed.ServerName
	tls.NextProtos = nil
	return grpc.NewClient("passthrough:///"+m.Name+":7443", grpc.WithTransportCredentials(credentials.NewTLS(tls)),
		grpc.WithContextDialer(from(d.Testbed, m.Name)))
}

// from returns a function that connects from within a testbed's host.
func from(t *testbed.Testbed, host string) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, address string) (net.Conn, error) {
		return t.Dial(ctx, host, "tcp", address)
	}
}

// close removes the testbed.
func (d *bed) close(ctx context.Context) error {
	for _, c := range d.conns {
		if c != nil {
			c.Close()
		}
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	return testbed.Down(ctx, d.dir, d.name)
}
