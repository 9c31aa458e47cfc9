# Application servers with Action Cable. Each broadcasts what a page says to all pages.
#
# The arguments are the ports. Each port gets a process, whose settings are the files of the guide in the folder with the port's name.

require "active_support/all"
require "action_dispatch"
require "action_cable"
require "puma"
require "puma/server"
require "yaml"

class ChatChannel < ActionCable::Channel::Base
  def subscribed = stream_from("lobby")
  def receive(data) = ActionCable.server.broadcast("lobby", { text: data["text"] })
end

ARGV.each do |port|
  fork do
    config = ActionCable.server.config
    config.cable = YAML.load_file("#{port}/cable.yml")["production"].with_indifferent_access
    config.logger = ActiveSupport::TaggedLogging.new(Logger.new($stderr, level: :warn))
    config.disable_request_forgery_protection = true
    server = Puma::Server.new(ActionCable.server)
    server.add_tcp_listener("127.0.0.1", port.to_i)
    server.run.join
  end
end
Process.waitall
