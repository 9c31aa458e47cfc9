<?php
// Publishes with Symfony's Mercure component. Each line of the input has the arguments of an Update; the output is its ID.
require 'Symfony/Component/Mercure/autoload.php';

use Symfony\Component\Mercure\{Hub, Jwt\StaticTokenProvider, Update};

$hub = new Hub($argv[1], new StaticTokenProvider($argv[2]));
while ($line = fgets(STDIN)) {
    echo $hub->publish(new Update(...json_decode($line, true))), "\n";
}
