# A Wherry cluster of three Debian machines, for libvirt and VirtualBox. See docs/vagrant.md.

require "shellwords"

# The other machines need the first machine's cluster.
ENV["VAGRANT_NO_PARALLEL"] = "yes"

package = ENV["WHERRY_PACKAGE"] || Dir[File.join(__dir__, "dist", "wherry*amd64.deb")].max_by { |file| File.mtime(file) }

# Runs a command as root on a machine, and returns the command's standard output.
capture = lambda do |machine, command|
  output = +""
  machine.communicate.sudo(command) { |stream, text| output << text if stream == :stdout }
  output
end

Vagrant.configure("2") do |config|
  config.vm.box = "debian/bookworm64"
  config.vm.synced_folder ".", "/vagrant", disabled: true
  %w[libvirt virtualbox].each do |name|
    config.vm.provider name do |provider|
      provider.memory = 1024
    end
  end

  if package
    config.vm.provision "file", source: package, destination: "/tmp/wherry.deb"
    config.vm.provision "shell", inline: "apt-get update -qq && apt-get install -qq /tmp/wherry.deb",
                                 env: { "DEBIAN_FRONTEND" => "noninteractive" }
  else
    config.trigger.before :up, :provision do |trigger|
      trigger.ruby { abort "dist/ has no package: run `make package ARCH=amd64`, or set WHERRY_PACKAGE to a .deb file" }
    end
  end

  (1..3).each do |n|
    config.vm.define "wherry#{n}", primary: n == 1 do |node|
      node.vm.hostname = "wherry#{n}"
      node.vm.network "private_network", ip: "192.168.56.#{10 + n}"

      # A trigger, because a provisioner cannot pass the token from one machine to another.
      node.trigger.after :up, :provision do |trigger|
        trigger.ruby do |env, machine|
          if n == 1
            capture.call(machine, "wherry cluster create")
            kubeconfig = env.local_data_path.join("kubeconfig")
            File.write(kubeconfig, capture.call(machine, "wherry cluster kubeconfig"), perm: 0o600)
            machine.ui.success("To use the cluster: export KUBECONFIG=#{kubeconfig}")
          else
            token = capture.call(env.machine(:wherry1, machine.provider_name), "wherry cluster token create --role node")
            capture.call(machine, "echo #{token.strip.shellescape} | wherry cluster join 192.168.56.11:7443")
            machine.ui.success("The machine has joined the cluster.")
          end
        end
      end
    end
  end
end
