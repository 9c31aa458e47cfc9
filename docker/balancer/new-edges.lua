-- HAProxy uses an edge as soon as it finds its address, before the first health check. A new edge refuses requests until it has joined the
-- cluster. So an unused slot has the weight 0, and keeps it until its edge has passed a check.
core.register_task(function()
  while true do
    for _, server in pairs(core.backends.edges.servers) do
      local stats = server:get_stats()
      if stats.status:find("^MAINT") then
        server:set_weight("0")
      elseif stats.check_health > stats.check_rise then -- Before the first check, they are equal.
        server:set_weight("1")
      end
    end
    core.msleep(500)
  end
end)
